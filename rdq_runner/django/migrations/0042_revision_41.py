from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0041_revision_40"),)
    operations = (InstallSchema(41),)
