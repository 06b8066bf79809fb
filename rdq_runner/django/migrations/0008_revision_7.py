from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0007_revision_6"),)
    operations = (InstallSchema(7),)
