from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0017_revision_16"),)
    operations = (InstallSchema(17),)
